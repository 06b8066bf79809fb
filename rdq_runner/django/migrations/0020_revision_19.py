from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0019_revision_18"),)
    operations = (InstallSchema(19),)
