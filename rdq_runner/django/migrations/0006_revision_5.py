from django.db import migrations

from rdq_runner.django.migrations import InstallSchema


class Migration(migrations.Migration):
    dependencies = (("rdq", "0005_revision_4"),)
    operations = (InstallSchema(5),)
