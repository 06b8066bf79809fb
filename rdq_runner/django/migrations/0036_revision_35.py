from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0035_revision_34"),)
    operations = (InstallSchema(35),)
